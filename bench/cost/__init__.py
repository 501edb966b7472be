"""What a request, a call of the client or an idle node costs."""
