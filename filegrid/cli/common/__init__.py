"""Output, argument types and other helpers that the subcommands share."""
