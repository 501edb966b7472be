"""``dynafast demo``: stores files on a local cluster and reads them back while nodes join, crash and leave."""
