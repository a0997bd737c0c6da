"""What happens around one handler: its context, middleware, hygiene, how it is stopped, its verdict."""
