"""Serves a feed to devices over HTTP."""
