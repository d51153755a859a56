"""Files as visitors see them: sessions, paths, uploads and sharing links. No HTTP here."""
