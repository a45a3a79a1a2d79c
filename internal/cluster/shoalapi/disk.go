package shoalapi

// PathDisk returns a [DiskReport].
const PathDisk = Prefix + "/disk"

// DiskReport explains what uses the disk that holds a node's data directory. All sizes are allocated bytes.
type DiskReport struct {
	// DataRoot is the path of the data directory.
	DataRoot string
	// Used is the used space of the whole file system.
	Used int64
	// Free is the free space, without the blocks that are reserved for root.
	Free int64
	// UsedInodes is 0 on a file system without a fixed number of inodes.
	UsedInodes int64
	// FreeInodes is 0 on such a file system too.
	FreeInodes int64
	// Room is the space that is left below the `disk-full` threshold.
	Room int64
	// LacksInodes means that the inodes have reached that threshold, so Room is of no use.
	LacksInodes bool `json:",omitempty"`
	// NextBackup is the temporary space that the largest scheduled volume backup needs.
	NextBackup int64
	// Categories add up to the data directory, without other file systems that are mounted in it.
	Categories []DiskCategory
	// Stacks lists the stacks' parts of these categories, the largest stack first.
	Stacks []StackDiskUsage
}

// DiskCategory is one kind of data in a node's data directory.
type DiskCategory struct {
	// Name identifies the category, such as `build-cache`.
	Name string
	// Title is the name for people.
	Title string
	// Size is the space that the category uses.
	Size int64
	// Inodes counts files and directories. The layers of the build cache count as images here.
	Inodes int64
	// Limit is the category's share of the disk, if it has a share.
	Limit int64 `json:",omitempty"`
}

// StackDiskUsage is the space that a stack uses on one node.
type StackDiskUsage struct {
	// Stack is empty for what is shared or belongs to no stack.
	Stack string
	// Volumes includes volume replicas and data that was set aside.
	Volumes int64
	// Images counts the layers that no other stack uses.
	Images int64
	// Containers counts the files that containers have written outside volumes.
	Containers int64
	// Logs includes retained logs.
	Logs int64
	// Total is the sum of the four sizes.
	Total int64
	// Inodes counts the files and directories of the volumes, containers and logs.
	Inodes int64
}
