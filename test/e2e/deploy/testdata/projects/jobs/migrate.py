from shop import query

MIGRATIONS = [
    "CREATE TABLE notes (name text)",
]

query("CREATE TABLE IF NOT EXISTS migrations (statement text)")
for statement in MIGRATIONS:
    if statement not in query("SELECT statement FROM migrations"):
        query(statement)
        query("INSERT INTO migrations VALUES (%s)", statement)
