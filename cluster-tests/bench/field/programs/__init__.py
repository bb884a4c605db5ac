"""The devices, callers, baseline servers and network emulators that the benchmarks run as processes."""
