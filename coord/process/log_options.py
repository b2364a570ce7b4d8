"""The values of `--log-level` and `--log-format`, for members and workers."""

LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("console", "json")
