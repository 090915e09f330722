"""Turns a function and its arguments into jobs."""
