// Package images implements [engine.Images] on containerd's stores: it pulls, pushes, loads, saves, lists, tags and
// removes images, and prepares the snapshots from which containers start.
//
// It owns image names, blobs, unpacked layers and all traffic with registries. It never changes a container, and
// knows only which images containers use; see [ledger.Ledger.ContainersByImage].
//
// containerd keeps one record per image name. An untagged image is stored under a "dangling name", which is
// [ledger.DanglingPrefix] followed by its ID.
package images

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/containerd/containerd/v2/client"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Snapshotter is the containerd snapshotter that holds unpacked layers and root filesystems.
const Snapshotter = "overlayfs"

// Config configures a [Service].
type Config struct {
	Client     *client.Client
	Namespace  string // containerd namespace
	Ledger     *ledger.Ledger
	Registries RegistryConfig
	Log        *slog.Logger
	// Transact makes several changes through Client one write.
	Transact func(context.Context, func(context.Context) error) error
}

// Service manages the images in one containerd namespace. It is safe for concurrent use.
type Service struct {
	client     *client.Client
	transact   func(context.Context, func(context.Context) error) error
	namespace  string
	records    c8dimages.Store
	snapshots  snapshots.Snapshotter
	ledger     *ledger.Ledger
	registries *registries
	log        *slog.Logger

	peers atomic.Pointer[engine.Peers]

	lookups *lru.Cache[remoteBlob, json.RawMessage]

	cache   variantCache
	pulls   keyedLock  // by image name
	pruneMu sync.Mutex // held during a prune

	namesMu  sync.Mutex            // serializes changes of image names and guards acquired
	acquired map[digest.Digest]int // unreleased Acquire calls, by image ID
}

var _ engine.Images = (*Service)(nil)

// New returns a Service. It fails only if cfg.Registries is invalid.
func New(cfg Config) (*Service, error) {
	regs, err := newRegistries(&cfg.Registries)
	if err != nil {
		return nil, err
	}

	lookups, err := lru.New[remoteBlob, json.RawMessage](maxCachedBlobs)
	if err != nil {
		return nil, err
	}

	return &Service{
		client:     cfg.Client,
		transact:   cfg.Transact,
		namespace:  cfg.Namespace,
		records:    cfg.Client.ImageService(),
		snapshots:  cfg.Client.SnapshotService(Snapshotter),
		ledger:     cfg.Ledger,
		registries: regs,
		log:        cfg.Log,
		lookups:    lookups,
		acquired:   map[digest.Digest]int{},
	}, nil
}

// withNamespace returns ctx with the service's containerd namespace.
func (s *Service) withNamespace(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, s.namespace)
}
