@node "%~dp0seqctl" %*
