package control

import "context"

// Fork returns a Control that works on a copy of the swarm's records, including every acknowledged write. It
// validates and applies requests as c does, without affecting c.
func (c *Control) Fork(ctx context.Context) (*Control, error) {
	m, _, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	f := New(c.images)
	f.Activate(&Manager{
		NodeID:       m.NodeID,
		Store:        m.Store.Fork(),
		ReadBarrier:  func(context.Context) error { return nil },
		Leader:       m.Leader,
		CheckDemote:  m.CheckDemote,
		HostPrefixes: m.HostPrefixes,
	})
	return f, nil
}
