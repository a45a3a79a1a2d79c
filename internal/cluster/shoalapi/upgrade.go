package shoalapi

// FinishedUpgrade holds the swarm's feature level before and after a request to [PathFinishUpgrade].
type FinishedUpgrade struct {
	From int
	To   int
}

// LevelCheck describes what the use of a feature would mean for the swarm; see [PathLevel].
type LevelCheck struct {
	// Level is the swarm's.
	Level int
	// OldManagers names the managers that do not support the feature's level, sorted.
	OldManagers []string `json:",omitempty"`
	// EndsUpgrade means that the level would rise, and so close the way back to the version before an upgrade.
	EndsUpgrade bool `json:",omitempty"`
}
