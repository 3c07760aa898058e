"""Fault schedules, and the injectors that carry them out."""
