"""The devices, callers, peers and network emulators that the benchmarks run as processes."""
