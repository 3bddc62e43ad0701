"""What the scenarios run on: database servers, a proxy with statement hooks, and quokka nodes.

Everything listens on 127.0.0.1. Starting servers and the MySQL protocol come from tests/torture.
"""
import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path.append(str(ROOT / "tests" / "torture"))
