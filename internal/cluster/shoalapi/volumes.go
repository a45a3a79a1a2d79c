package shoalapi

// MoveStarted is the response of [PathVolumeMove], [PathVolumeRecover] and [PathVolumeRestore].
type MoveStarted struct {
	Move string // the move's ID
}

// BackupRequested is the response of [PathVolumeBackup].
type BackupRequested struct {
	Request uint64 // the number that cluster.BackupState.Answered will reach
}

// PlacePassword is the response of [PathPlacePassword].
type PlacePassword struct{ Password string }
