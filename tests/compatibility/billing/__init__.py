"""The shop project with the features that 0.2.0 added. It runs on that release and on later versions."""
