package shoalapi

// DryRunChange describes an object that would be created, updated or removed.
type DryRunChange struct {
	Kind   string // network, secret, config, service, volume, node or swarm
	Action string // create, update, remove or, for a volume, move
	ID     string
	Name   string
	// Fields holds the spec fields that differ, by JSON path: all of them for a created object, and none for a
	// removed one. It never includes a secret's payload.
	Fields []DryRunField `json:",omitempty"`
	// Tasks is set only for services.
	Tasks *DryRunTasks `json:",omitempty"`
}

// DryRunField is a changed spec field. An empty From or To means that the field is unset.
type DryRunField struct {
	Path string
	From string
	To   string
}

// DryRunTasks counts the effects on a service's tasks. Started is computed only for replicated services.
type DryRunTasks struct {
	Replaced int // running tasks that would be out of date
	Started  int
	Stopped  int
	Runs     bool `json:",omitempty"` // a job would run, even if its spec is unchanged
}
