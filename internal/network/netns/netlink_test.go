package netns_test

import (
	"errors"
	"io/fs"
	"testing"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network/netns"
)

func TestRetryDump(t *testing.T) {
	for _, tt := range []struct {
		interruptions int
		then          error
		wantAttempt   int
	}{
		{0, nil, 1},
		{2, nil, 3},
		{1, fs.ErrPermission, 2},
		{100, nil, 5},
	} {
		attempt := 0
		got, err := netns.RetryDump(func() (int, error) {
			attempt++
			if attempt <= tt.interruptions {
				return attempt, netlink.ErrDumpInterrupted
			}
			return attempt, tt.then
		})
		if got != tt.wantAttempt || !errors.Is(err, tt.then) {
			t.Errorf("%+v: result of attempt %d, error %v", tt, got, err)
		}
	}
}
