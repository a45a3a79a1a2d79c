package netns

import (
	"fmt"

	vnetns "github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Scratch creates a namespace without a name. The kernel removes it, with all that is in it, after Close or when the
// process ends.
func Scratch() (*Namespace, error) {
	ns := &Namespace{}
	err := onLockedThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create network namespace: %w", err)
		}

		ns.handle, err = vnetns.Get()
		return err
	})
	if err != nil {
		return nil, err
	}

	return ns, nil
}
