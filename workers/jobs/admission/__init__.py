"""How enqueuing enforces quotas and limits. The steward's part is in `quotas` and `limits`.

quota_usage, quota_guard       measure what a queue holds, and refuse what does not fit
direct_admission, limit_units  admit a job in its enqueue if its limits have room
"""
