"""nvme_writer.py FILE: overwrites a few blocks in turn until /tmp/stop exists.

It reads each block before it overwrites it, and so notices a write that was lost, or that landed
after a later one. It prints how many milliseconds each round took.
"""

import mmap
import os
import sys
import time

BLOCK_BYTES = 4096
BLOCKS = 8


def content(number: int) -> bytes:
    return number.to_bytes(8, "little") * (BLOCK_BYTES // 8)


def main() -> None:
    file = os.open(sys.argv[1], os.O_RDWR | os.O_DIRECT)
    # Direct I/O needs an aligned buffer.
    buffer = mmap.mmap(-1, BLOCK_BYTES)
    number = 0
    while not os.path.exists("/tmp/stop"):
        began = time.monotonic()
        # The write comes first, so that it is what a paused node receives.
        buffer[:] = content(number)
        os.pwritev(file, [buffer], number % BLOCKS * BLOCK_BYTES)
        number += 1
        if number >= BLOCKS:
            os.preadv(file, [buffer], number % BLOCKS * BLOCK_BYTES)
            if buffer[:] != content(number - BLOCKS):
                found = int.from_bytes(buffer[:8], "little")
                sys.exit(f"expected write {number - BLOCKS}, found {found}")
        print(round((time.monotonic() - began) * 1000), flush=True)
        time.sleep(0.2)


if __name__ == "__main__":
    main()
