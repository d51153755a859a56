"""The admin process: REST API, live events and web page. An adapter without rules of its own."""
