"""The file API: paths, open files, sessions, uploads and trees. Every front end but the mount uses it."""
