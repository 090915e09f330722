"""Reads what the job of a function reports: results, exceptions, warnings and output."""
