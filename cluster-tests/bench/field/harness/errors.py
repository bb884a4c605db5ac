"""The error that ends a benchmark."""


class BenchmarkError(Exception):
    """A missing requirement, a failed call or a wrong reply. It is printed without a traceback."""


def first_cause(error: BaseException) -> BaseException:
    """Unwraps the exception groups that task groups raise."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
