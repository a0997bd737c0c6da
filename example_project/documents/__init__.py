"""The example app. It reads a folder of source files into documents and analyses each in a job."""
