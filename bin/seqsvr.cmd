@node "%~dp0seqsvr" %*
