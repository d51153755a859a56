"""The compactor: four finders of live bytes that should move, and the rewriter that moves them."""
