package shoalapi

// FinishedUpgrade holds the swarm's feature level before and after a request to [PathFinishUpgrade].
type FinishedUpgrade struct {
	From int
	To   int
}
