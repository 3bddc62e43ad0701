"""What the scenarios run on: database servers, a proxy with statement hooks, and quokka nodes.

Everything listens on 127.0.0.1. Starting servers and the MySQL protocol come from the torture test.
"""
import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parents[4]
sys.path.append(str(ROOT / "tests" / "system" / "torture"))
