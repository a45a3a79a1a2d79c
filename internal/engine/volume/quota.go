package volume

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"unsafe"

	"github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// The option optionSize limits a volume with a project quota. The project's number is stored only in the data's own
// inodes, so it follows every rename and is never inherited by another volume of the same name.
const optionSize = "size"

// minProject leaves the lower numbers to administrators.
const minProject = 1 << 30

// From linux/fs.h, linux/quota.h and linux/dqblk_xfs.h.
const (
	ioctlGetXattr  = 0x801c581f // FS_IOC_FSGETXATTR
	ioctlSetXattr  = 0x401c5820 // FS_IOC_FSSETXATTR
	inheritProject = 0x200      // FS_XFLAG_PROJINHERIT

	quotaGet        = 0x800007 // Q_GETQUOTA
	quotaSet        = 0x800008 // Q_SETQUOTA
	quotaStatus     = 0x5805   // Q_XGETQSTAT
	projectQuota    = 2        // PRJQUOTA
	projectEnforced = 1 << 5   // FS_QUOTA_PDQ_ENFD
	blockLimits     = 1        // QIF_BLIMITS
	quotaBlockSize  = 1024
)

// fileAttrs is struct fsxattr.
type fileAttrs struct {
	flags   uint32
	_       [2]uint32
	project uint32
	_       [3]uint32
}

// quota is struct if_dqblk.
type quota struct {
	hardBlocks uint64
	_          [4]uint64
	inodes     uint64
	_          [2]uint64
	valid      uint32
	_          uint32
}

var errNoQuota = ledger.Errorf(errdefs.ErrInvalidArgument, "quota size requested but no quota support: "+
	"the data root needs XFS or ext4 with the mount option prjquota, and Linux 5.14")

func parseSize(text string) (uint64, error) {
	size, err := units.RAMInBytes(text)
	if err != nil || size < units.MiB {
		return 0, fmt.Errorf("invalid size: %q: give 1M or more, such as 10G", text)
	}
	return uint64(size), nil
}

// PrepareQuota lets [SetQuota] limit what is written to dir from now on. At the first call, dir must be empty.
func PrepareQuota(dir string) error { return limitDir(dir, 0) }

// SetQuota limits the files in a directory that is empty or prepared. size is a volume's option; "" does nothing.
func SetQuota(dir, size string) error {
	if size == "" {
		return nil
	}

	bytes, err := parseSize(size)
	if err != nil {
		return err
	}

	return limitDir(dir, bytes)
}

// limitDir gives dir a project of its own, unless it has one, and sets its limit; 0 means none.
func limitDir(dir string, bytes uint64) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()

	var status [64]uint16 // struct fs_quota_stat, whose flags are at offset 2
	if quotactl(d, quotaStatus, 0, unsafe.Pointer(&status)) != nil || status[1]&projectEnforced == 0 {
		return errNoQuota
	}

	project, err := ownProject(d)
	if err == nil {
		limit := quota{hardBlocks: bytes / quotaBlockSize, valid: blockLimits}
		err = quotactl(d, quotaSet, project, unsafe.Pointer(&limit))
	}
	if err != nil {
		return fmt.Errorf("setting the quota of %s: %w", dir, err)
	}

	return nil
}

func ownProject(d *os.File) (uint32, error) {
	parent, err := os.Open(filepath.Dir(d.Name()))
	if err != nil {
		return 0, err
	}
	defer parent.Close()

	var attrs, inherited fileAttrs
	if err := errors.Join(attrs.ioctl(d, ioctlGetXattr), inherited.ioctl(parent, ioctlGetXattr)); err != nil {
		return 0, err
	}
	if attrs.project >= minProject && attrs.project != inherited.project {
		return attrs.project, nil
	}
	if empty, _ := isEmpty(d.Name()); !empty {
		return 0, errors.New("it has files from before quotas were enabled")
	}

	for {
		attrs.project = minProject + rand.Uint32N(minProject)
		attrs.flags |= inheritProject

		var used quota
		err := quotactl(d, quotaGet, attrs.project, unsafe.Pointer(&used))
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return 0, err
		}
		if used.inodes == 0 {
			return attrs.project, attrs.ioctl(d, ioctlSetXattr)
		}
	}
}

func (a *fileAttrs) ioctl(f *os.File, request uintptr) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(unsafe.Pointer(a))); errno != 0 {
		return errno
	}
	return nil
}

func quotactl(f *os.File, command uintptr, project uint32, arg unsafe.Pointer) error {
	command = command<<8 | projectQuota
	_, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, f.Fd(), command, uintptr(project), uintptr(arg), 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}
