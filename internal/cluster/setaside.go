package cluster

// SetAsideCause is the event that has replaced a volume's data.
type SetAsideCause string

// The causes for which data is set aside.
const (
	SetAsideByRestore       SetAsideCause = "restore"        // a [DataRestore]
	SetAsideByVolumeRestore SetAsideCause = "volume restore" // a backup of that volume alone
	SetAsideByFailover      SetAsideCause = "failover"       // also one that a user has asked for
	SetAsideByRollback      SetAsideCause = "rollback"       // the start copy of a failed revision
)

// SetAsideData records why the data of a [FormerHome] was replaced, and what ran with it.
type SetAsideData struct {
	Cause SetAsideCause
	// Revision, RevisionID and State are as in a [Checkpoint]. They are zero if the volume's stack has no revisions.
	Revision   int    `json:",omitempty"`
	RevisionID string `json:",omitempty"`
	State      string `json:",omitempty"`
	// AwaitsState is set from the swap until the leader has recorded State, which it does before it changes a service.
	AwaitsState bool `json:",omitempty"`
	// Before is the number of the first revision that the data has not seen.
	Before   int      `json:",omitempty"`
	DataMark DataMark `json:",omitzero"`
}

// RestoreOutcome is the part of an [Outcome] that says which data its revision restores.
type RestoreOutcome struct {
	// Before is the number of the first revision that this data has not seen. The next step back begins there.
	Before int
	// IsDone means that all volumes have that data.
	IsDone bool `json:",omitempty"`
}
