"""The parts of `rehearsal.py`."""
