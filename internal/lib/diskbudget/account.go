package diskbudget

// Category is a kind of data in the data directory. The API shows its value.
type Category string

// The categories.
const (
	InVolumes      Category = "volumes"
	InOldData      Category = "old-volume-data"
	InCopies       Category = "volume-copies"
	InImages       Category = "images"
	InBuildCache   Category = "build-cache"
	InContainers   Category = "containers"
	InLogs         Category = "logs"
	InRetainedLogs Category = "retained-logs"
	InHistory      Category = "history"
	InState        Category = "cluster-state"
	InReserve      Category = "reserve"
	InOther        Category = "other"
)

// Account is what the space of a file is charged to.
type Account struct {
	Category Category
	Stack    string // empty for none
}

// Layout holds the accounts of directories, by path. A directory without an entry has its parent's account.
type Layout map[string]Account
