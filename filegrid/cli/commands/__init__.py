"""The subcommands of `filegrid`. Each module is imported only when one of its commands runs."""
