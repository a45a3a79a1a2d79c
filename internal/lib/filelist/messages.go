package filelist

// Query asks a node about a folder.
type Query struct {
	// WantsBase asks for [State.Base].
	WantsBase bool `cbor:",omitempty"`
	// Probes asks for [State.Present] at each Path, and for [State.Received] of each Content.
	Probes []Entry `cbor:",omitempty"`
	// Lists asks for [State.Tree] at and below these paths.
	Lists []string `cbor:",omitempty"`
	// IsOfSetAside makes Lists mean the latest versions that pushes have replaced.
	IsOfSetAside bool `cbor:",omitempty"`
}

// State is the answer to a [Query].
type State struct {
	Base    Base      `cbor:",omitempty"`
	Present []Present `cbor:",omitempty"`
	// Received has the bytes that the node holds of each probe's content, or -1 if it needs nothing more.
	Received []int64 `cbor:",omitempty"`
	// Tree has the content [Other] for each file.
	Tree []Entry `cbor:",omitempty"`
	// Free is the room on the folder's disk, in bytes.
	Free int64
	// IsMissing is set by a client that has found no such volume on the node.
	IsMissing bool `cbor:"-"`
}

const (
	// PageSize limits [Page.Children].
	PageSize = 100
	// MaxEditedSize is the size of the largest file that has a hash in a [Page], and so can be edited, in bytes.
	MaxEditedSize = 1 << 20
)

// PageQuery asks for a [Page]. Filter selects the names that contain it, in any case, and Offset skips some of those.
type PageQuery struct {
	Path, Filter string
	Offset       int
}

// Page describes a path and, for a folder, some of the Total entries in it.
type Page struct {
	Entry    Entry
	Children []Entry `cbor:",omitempty"`
	Total    int
}

// Copy is a writable copy of version 0.7.0: an image that each task of a service has mounted with a layer of its own.
type Copy struct {
	Service string // its full name
	Image   string
	// Subpath is where its files belong in the folder.
	Subpath string
}

// These are the PAX records of a file in an upload, whose name is its path in the folder.
const (
	// RecordSum is the file's hash, in hexadecimal.
	RecordSum = "SHOAL.sum"
	// RecordOffset is the number of bytes that the node has already, and that the entry leaves out.
	RecordOffset = "SHOAL.offset"
)
