"""What jobs keep when their code is deployed again, and when operators edit or redrive them."""
