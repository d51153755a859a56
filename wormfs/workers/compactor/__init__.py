"""The compactor (docs/use/space.md): candidates are planned into moves, which the rewriter carries out."""
