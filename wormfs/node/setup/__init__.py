"""Sets a server up: what `wormfs init`, `join` and `node readdress` do. Each can be killed and run again."""
