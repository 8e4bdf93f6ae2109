"""Time a job that runs a tool against a router."""

import resource
import statistics
import time
from collections.abc import Callable
from typing import NamedTuple


class Result(NamedTuple):
    seconds: float
    tool_cpu: float  # seconds
    router_cpu: float  # seconds


def read_clocks(router_pid: int) -> Result:
    tools = resource.getrusage(resource.RUSAGE_CHILDREN)
    router_clock = (~router_pid << 3) | 2  # Linux derives the id of a process's CPU clock from its pid
    return Result(time.monotonic(), tools.ru_utime + tools.ru_stime, time.clock_gettime(router_clock))


def time_job(router_pid: int, job: Callable[[], object]) -> Result:
    """Run a job. The tool's CPU time is that of the child processes that the job waits for."""
    before = read_clocks(router_pid)
    job()
    return Result(*(end - start for start, end in zip(before, read_clocks(router_pid), strict=True)))


def medians(series: list[Result]) -> Result:
    return Result(*map(statistics.median, zip(*series, strict=True)))
