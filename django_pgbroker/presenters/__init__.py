"""The fields of each detail page, declared once for the admin and the ``show`` commands.

A presenter turns the result of a query in ``operations`` into sections of typed values. It runs no query and writes no
markup: ``admin/rendering.py`` renders the sections as HTML, and ``management/output/rendering.py`` as text.
"""
