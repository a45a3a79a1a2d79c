package cluster

// DatabasePorts names the programs whose usual TCP port is seldom meant for the internet.
var DatabasePorts = map[uint32]string{
	1433: "SQL Server", 2379: "etcd", 3306: "MySQL", 5432: "PostgreSQL", 5672: "RabbitMQ", 5984: "CouchDB",
	6379: "Redis", 9042: "Cassandra", 9200: "Elasticsearch", 11211: "Memcached", 27017: "MongoDB",
}

// IsDatabasePort reports whether a TCP port is the usual one of a database, a cache or a message broker.
func IsDatabasePort(port uint16) bool { return DatabasePorts[uint32(port)] != "" }
