"""The mailroom project with the features that 0.4.0 added. It runs on that release and on the working tree."""
