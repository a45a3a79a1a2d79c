package protocol

import "shoal.dev/shoal/internal/cluster"

// KeptImages lists the swarm's images in which a node has a part, sorted by ID.
type KeptImages struct{ All []KeptImage }

// KeptImage is an image as one node sees it.
type KeptImage struct {
	// Ref is the record's [cluster.Image.Ref]. Root, Index and Parts are its fields.
	Ref   string
	Root  cluster.ImageBlob
	Index string `json:",omitempty"`
	Parts []cluster.ImagePart
	// Keep means that the node is to get and keep a whole copy. Otherwise it only tells whether it has one.
	Keep bool `json:",omitempty"`
	// Held means that the record has the node as a holder.
	Held bool `json:",omitempty"`
	// Failed means that the record has a failure of the node.
	Failed bool `json:",omitempty"`
	// Sources counts the holders that are up, for a keeper that is none. A change is a reason to try again.
	Sources int `json:",omitempty"`
}
