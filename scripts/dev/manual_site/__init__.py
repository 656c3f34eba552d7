"""Turns the manual, which is written for GitHub and for a text editor, into a project for the site generator."""
