"""The error that modules report to the user."""


class Failure(Exception):
    """An operating error or bad input. Its text names the cause and holds no secret."""
