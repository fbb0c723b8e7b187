"""The blocking and the asyncio client, and the features on top of them, such as workers, entities and the vault."""
