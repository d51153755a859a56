"""The master's background work: repair, scrub, rebalance, packing, garbage collection."""
