"""The generated memory test: no command ends a process that has the manual's memory. See README.md."""
