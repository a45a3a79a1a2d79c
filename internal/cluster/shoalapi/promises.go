package shoalapi

// Promise is one of the three things that Shoal does for a release without being asked.
type Promise string

// The values of [Promise].
const (
	PromiseZeroDowntime Promise = "zero-downtime" // a good release fails no request
	PromiseRollback     Promise = "rollback"      // a bad release goes back by itself
	PromiseUndo         Promise = "undo"          // one command takes code and data back
)

// Limitation is one cause for which a stack does not get some of the promises.
type Limitation struct {
	// Promises has some of "zero-downtime", "rollback" and "undo".
	Promises []Promise
	// Kind names the cause for programs, such as "host-folder".
	Kind string
	// Subjects names the services, volumes or folders that have the cause.
	Subjects []string
	// Cause and Remedy are sentences. Remedy is empty if no change of the files removes the cause.
	Cause  string
	Remedy string `json:",omitempty"`
}

// The values of [Submission.ShowLimitations].
const (
	ShowIfChanged = "changed"
	ShowAlways    = "always"
)
