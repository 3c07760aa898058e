"""A minimal read-only client for `ls`, `stat` and shell completion.

Importing Twisted, protobuf and the full client takes several times as long as a listing, so these
modules use only the standard library.
"""
