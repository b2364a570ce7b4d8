"""Building blocks of recipes: claims, wait queues, timeouts, and the client interface."""
