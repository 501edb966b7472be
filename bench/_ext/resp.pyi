CODEC: object
