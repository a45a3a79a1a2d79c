package usage

// DiskFault is the reason why programs cannot write to a node's disk. It is empty if they can.
type DiskFault string

// The faults of a disk.
const (
	DiskNoSpace  DiskFault = "no-space"
	DiskNoInodes DiskFault = "no-inodes"
	DiskReadOnly DiskFault = "read-only"
	DiskFailing  DiskFault = "failing"
)

// Describe continues a sentence that begins with the node.
func (f DiskFault) Describe() string {
	switch f {
	case DiskNoSpace:
		return "has a full disk, with no space left"
	case DiskNoInodes:
		return "has a full disk, with no inodes left"
	case DiskReadOnly:
		return "has a read-only disk"
	}
	return "cannot write to its disk"
}

// Advise returns what to do on the node.
func (f DiskFault) Advise() string {
	switch f {
	case DiskNoSpace:
		return "stop what fills the disk, and delete files; 'shoal system df' there shows what uses the space"
	case DiskNoInodes:
		return "stop what creates files, and delete some; 'shoal system df' there shows where they are"
	}
	return "look for disk errors in 'dmesg' there, repair the file system with fsck, and reboot"
}
