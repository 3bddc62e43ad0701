"""The scenarios, by topic. The name of each states the guarantee that it checks."""
