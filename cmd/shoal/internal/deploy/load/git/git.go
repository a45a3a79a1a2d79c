// Package git reads Git repositories over HTTPS and SSH, for the child that the leader runs for `stack follow`.
//
// [Confine] first shuts the process into its folder. [Client.PollHeads] then tells where refs point, and [Client.Fetch]
// writes the files of one commit. The wire and pack formats are go-git's. The connections are this package's
// (https.go, ssh.go), so that each has a deadline, a bound and a check of its address.
//
// It runs no program, and reads no settings of Git or SSH.
package git

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"sync"
	"syscall"
	"time"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/packfile"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/sideband"
	"github.com/go-git/go-git/v5/storage/memory"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	pollTimeout  = 20 * time.Second
	fetchTimeout = 10 * time.Minute
	// looksPerServer stays below the ten unfinished logins that sshd allows by default.
	looksPerServer = 8
)

// Client reaches Git servers. It is safe for concurrent use.
type Client struct {
	// Tests replace these, since their servers are on the loopback.
	parseURL     func(string) (cluster.GitURL, error)
	checkAddress func(netip.Addr) error
	proxy        func(*http.Request) (*url.URL, error)

	mu         sync.Mutex
	transports map[string]*http.Transport // by CA and proxy
}

// NewClient returns a client that dials only what [cluster.CheckGitAddress] allows, and the environment's proxy.
func NewClient() *Client {
	return &Client{
		parseURL:     cluster.ParseGitURL,
		checkAddress: cluster.CheckGitAddress,
		proxy:        http.ProxyFromEnvironment,
	}
}

// dial checks each address after the name has been resolved, which also covers a redirect.
func (c *Client) dial(ctx context.Context, network, server string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
		to, err := netip.ParseAddrPort(address)
		if err != nil {
			return err
		}
		return c.checkAddress(to.Addr())
	}}
	return dialer.DialContext(ctx, network, server)
}

// session is a conversation with a server's git-upload-pack. It ends with its context.
type session struct {
	refs *advertisement
	// send sends the request for a pack, and returns the response.
	send    func(request []byte) (io.Reader, error)
	hostKey string // over SSH
}

// open starts a session, and reads what the server says of the refs.
func (c *Client) open(ctx context.Context, remote shoalapi.GitRemote, refs []string) (*session, error) {
	u, err := c.parseURL(remote.URL)
	if err != nil {
		return nil, err
	}

	open := c.openHTTPS
	if u.IsSSH {
		open = c.openSSH
	}

	s, err := open(ctx, u, remote, refs)
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("%s has not answered in time", u.Server())
	}
	return s, err
}

// PollHeads reports where the ref of each remote points, as the answers come. Remotes that differ only in their ref
// share a request. report is called concurrently.
func (c *Client) PollHeads(ctx context.Context, remotes []shoalapi.GitRemote, report func(shoalapi.GitHead)) {
	groups := map[shoalapi.GitRemote][]int{}
	for i, remote := range remotes {
		remote.Ref, remote.Branches = "", ""
		groups[remote] = append(groups[remote], i)
	}

	var looking sync.WaitGroup
	slots := map[string]chan struct{}{}
	for repository, indexes := range groups {
		u, _ := c.parseURL(repository.URL) // open reports the error
		if slots[u.Server()] == nil {
			slots[u.Server()] = make(chan struct{}, looksPerServer)
		}

		var refs []string
		for _, i := range indexes {
			refs = append(refs, remotes[i].Ref)
			if pattern := remotes[i].Branches; pattern != "" {
				refs = append(refs, pattern)
			}
		}

		slot := slots[u.Server()]
		looking.Go(func() {
			slot <- struct{}{}
			defer func() { <-slot }()

			ctx, cancel := context.WithTimeout(ctx, pollTimeout)
			defer cancel()

			s, err := c.open(ctx, repository, refs)
			for _, i := range indexes {
				head := describeHead(s, remotes[i].Ref, err)
				head.Remote = i
				if head.Error == "" && remotes[i].Branches != "" {
					head.Branches = s.refs.listBranches(remotes[i].Branches, remotes[i].Ref)
				}
				report(head)
			}
			if err == nil && u.IsSSH {
				_, _ = s.send(pktline.FlushPkt) // spares the server's log a complaint
			}
		})
	}
	looking.Wait()
}

// describeHead returns where a ref points in a session that has opened with err.
func describeHead(s *session, ref string, err error) (head shoalapi.GitHead) {
	if err == nil {
		head.HostKey = s.hostKey
		_, head.Commit, err = s.refs.resolve(ref)
	}
	if err != nil {
		head.Error = err.Error()
	}
	if untrusted, ok := errors.AsType[hostKeyError](err); ok {
		head.OfferedHostKey = untrusted.offered
	}
	if busy, ok := errors.AsType[busyError](err); ok {
		head.RetryAfter = busy.retryAfter
	}
	return head
}

// Fetch returns the commit with this ID, without its history. If the ref points elsewhere or cannot be read, it returns
// nil and a head that says so.
func (c *Client) Fetch(ctx context.Context, remote shoalapi.GitRemote, id string) (*Snapshot, shoalapi.GitHead) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	s, err := c.open(ctx, remote, []string{remote.Ref})
	head := describeHead(s, remote.Ref, err)
	if head.Commit != id {
		return nil, head
	}

	tip, _, _ := s.refs.resolve(remote.Ref) // the head has the error
	objects, err := s.fetchPack(tip, 1)
	if err != nil {
		return nil, describeHead(s, remote.Ref, fmt.Errorf("fetching commit %.7s: %w", id, err))
	}
	remote.HostKey = head.HostKey // for the submodules
	return &Snapshot{
		client:  c,
		remote:  remote,
		objects: objects,
		id:      plumbing.NewHash(id),
	}, head
}

func (s *session) fetchPack(tip string, depth int) (*memory.Storage, error) {
	request := packp.NewUploadPackRequestFromCapabilities(s.refs.capabilities)
	request.Wants = []plumbing.Hash{plumbing.NewHash(tip)}
	request.Depth = packp.DepthCommits(depth)
	_ = request.Capabilities.Set(capability.Shallow) // it takes no value
	// multi_ack stays, since Azure DevOps demands it. It changes nothing for a client that has no commits.
	request.Capabilities.Delete(capability.ThinPack)
	request.Capabilities.Delete(capability.Sideband)

	var text bytes.Buffer
	if err := request.UploadRequest.Encode(&text); err != nil {
		return nil, err
	}
	if err := pktline.NewEncoder(&text).EncodeString("done\n"); err != nil {
		return nil, err
	}

	body, err := s.send(text.Bytes())
	if err != nil {
		return nil, err
	}

	response := packp.NewUploadPackResponse(request)
	if err := response.Decode(io.NopCloser(body)); err != nil {
		return nil, err
	}

	var pack io.Reader = response
	if request.Capabilities.Supports(capability.Sideband64k) {
		pack = sideband.NewDemuxer(sideband.Sideband64k, response)
	}

	objects := memory.NewStorage()
	return objects, packfile.UpdateObjectStorage(objects, pack)
}
