"""HTTP/1.1 for the gateway. llhttp parses the headers; bodies go from the socket straight into buffers."""
