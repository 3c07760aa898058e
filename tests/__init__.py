"""The tests of FileGrid."""

from hypothesis import HealthCheck, settings

# The too_slow health check measures wall-clock time, and other tests share the CPUs.
settings.register_profile("shared", suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("shared")
