"""sqlite_writer.py DATABASE COUNT STOP: commits until the file STOP exists, and counts in COUNT."""

import os
import sqlite3
import sys
import time

database, count_file, stop_file = sys.argv[1:]
connection = sqlite3.connect(database, timeout=300, isolation_level=None)
count = 0
while not os.path.exists(stop_file):
    connection.executescript(
        """begin immediate; update counter set n = n + 1;
        insert into log select n, randomblob(3000) from counter; commit;"""
    )
    count += 1
    with open(f"{count_file}.new", "w") as file:
        print(count, file=file)
    os.rename(f"{count_file}.new", count_file)
    # SQLite's locks are not fair.
    time.sleep(0.1)
