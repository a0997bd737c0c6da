"""The shop project with the features that 0.3.0 added. It runs on that release and on the working tree."""
