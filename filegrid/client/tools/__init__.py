"""The work behind commands such as fsck, explain, du, bench and join."""
