"""What the scenarios run on: a node, databases, a proxy that breaks connections, and the consumer programs."""
