package usage

// DiskFault is the reason why programs cannot write to a node's disk. It is empty if they can.
type DiskFault string

// The faults of a disk.
const (
	DiskNoSpace         DiskFault = "no-space"
	DiskNoInodes        DiskFault = "no-inodes"
	DiskNoSpaceOrInodes DiskFault = "no-space-or-inodes"
	DiskReadOnly        DiskFault = "read-only"
	DiskFailing         DiskFault = "failing"
)

// IsFull reports whether deleting files ends the fault.
func (f DiskFault) IsFull() bool {
	return f == DiskNoSpace || f == DiskNoInodes || f == DiskNoSpaceOrInodes
}

// Describe continues a sentence that begins with the node.
func (f DiskFault) Describe() string {
	switch f {
	case DiskNoSpace:
		return "has a full disk, with no space left"
	case DiskNoInodes:
		return "has a full disk, with no inodes left"
	case DiskNoSpaceOrInodes:
		return "has a full disk, with no space left and no inodes left"
	case DiskReadOnly:
		return "has a read-only disk"
	}
	return "cannot write to its disk"
}

// Advise returns what to do on the node.
func (f DiskFault) Advise() string {
	switch f {
	case DiskNoSpace, DiskNoSpaceOrInodes:
		return "stop what fills the disk, and delete files; 'shoal system df' there shows what uses the space"
	case DiskNoInodes:
		return "stop what creates files, and delete some; 'shoal system df' there shows where they are"
	}
	return "look for disk errors in 'dmesg' there, repair the file system with fsck, and reboot"
}
