"""The parts of the service registry.

records       an instance, its stored marks, and which instances get calls
registration  keeps an instance listed while any of its processes lives
health        runs the health check of an instance
drains        takes an instance out of service, and returns it
"""
