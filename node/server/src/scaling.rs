//! Test support: checks that the work and memory of a parser grow no faster than its input.
//!
//! Both measurements are per thread, so other tests and other processes do not affect them. The
//! code under test must therefore run on the calling thread.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// How many times larger the second input is.
const GROWTH: u32 = 10;
/// The allowed increase in cost per unit of input. The factor is about 1 for linear code, up to 2
/// for code that sorts or doubles its buffers, and [`GROWTH`] for quadratic code.
const TOLERANCE: u32 = 4;
/// The number of measurements. Taking their minimum removes the noise from interrupts and cold
/// caches.
const SAMPLES: usize = 5;
/// Costs below these values are too small to compare.
const CPU_NOISE: Duration = Duration::from_micros(200);
const MEMORY_NOISE_BYTES: u64 = 4 * 1024;

/// Asserts that `run` takes linear CPU time and peak memory on inputs of `size` and ten times `size`.
///
/// Choose `size` so that the larger input takes at least a millisecond.
#[track_caller]
pub(crate) fn assert_linear<I>(name: &str, size: usize, make_input: impl Fn(usize) -> I, run: impl Fn(&I)) {
    let small = make_input(size);
    let large = make_input(size * GROWTH as usize);

    // The small and the large measurements process the same total amount of input. They alternate
    // so that machine noise affects both equally.
    let mut small_time = Duration::MAX;
    let mut large_time = Duration::MAX;
    for _ in 0..SAMPLES {
        small_time = small_time.min(cpu_time(|| (0..GROWTH).for_each(|_| run(&small))));
        large_time = large_time.min(cpu_time(|| run(&large)));
    }
    assert!(
        large_time <= small_time * TOLERANCE + CPU_NOISE,
        "{name}: CPU time is not linear: {GROWTH} inputs of size {size} take {small_time:?}, and one input \
         {GROWTH} times as large takes {large_time:?}",
    );

    let small_bytes = allocation_counter::measure(|| run(&small)).bytes_max;
    let large_bytes = allocation_counter::measure(|| run(&large)).bytes_max;
    assert!(
        large_bytes <= small_bytes * u64::from(GROWTH * TOLERANCE) + MEMORY_NOISE_BYTES,
        "{name}: memory is not linear: size {size} takes {small_bytes} bytes, and {GROWTH} times that size \
         takes {large_bytes} bytes",
    );
}

fn cpu_time(work: impl FnOnce()) -> Duration {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("CPU time is not negative");
    let start = now();
    work();
    now() - start
}

mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    #[should_panic(expected = "CPU time is not linear")]
    fn quadratic_work_is_detected() {
        let numbers = |size| (0..size).collect::<Vec<usize>>();
        assert_linear("search", 200, numbers, |numbers| {
            black_box(numbers.iter().filter(|number| black_box(numbers).contains(number)).count());
        });
    }

    #[test]
    #[should_panic(expected = "memory is not linear")]
    fn quadratic_memory_is_detected() {
        // The capacity is never written to, so only the memory grows quadratically.
        let reserve = |size: &usize| drop(black_box(Vec::<u8>::with_capacity(size * size)));
        assert_linear("table", 20, |size| size, reserve);
    }
}
