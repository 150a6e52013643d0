"""Client libraries, tools and applications that use Redis. The subfolders have the programs that scenarios run."""
