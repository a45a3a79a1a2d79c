package shoalapi

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// PathFiles makes an image of a tar archive, which may have the Content-Encoding gzip, for the parameter "stack". The
// image fits any platform, has no name, and is kept for an hour. The answer is its [AddImagePart].
// With the parameter "base", the archive is a layer with the changes to the entries that a GET returns for that image.
const PathFiles = Prefix + "/files"

// MaxFilesSize limits that archive, in bytes.
const MaxFilesSize = 1 << 30

// AddImage is the body of a POST to [PathImages], which makes an image that nodes have just built or loaded the
// swarm's. To add an archive, send it to Docker's POST /images/load, and then name its digest in a part without a node.
type AddImage struct {
	// Names holds repositories below [cluster.SwarmImageHost], such as swarm.alt/shop/web, or tags, which move to this
	// image. The first gives the reference in the answer.
	Names []string
	// Stack, Source and Builder are optional; see [cluster.Image].
	Stack   string `json:",omitempty"`
	Source  string `json:",omitempty"`
	Builder string `json:",omitempty"`
	// VariablesNumber is the [cluster.VariableSet.Number] that the client had read before the build. Clients up to
	// version 0.6 leave it out.
	VariablesNumber *uint64 `json:",omitempty"`
	// Parts has one image, which is taken as it is, or one for each platform, which are joined in an index.
	Parts []AddImagePart
}

// AddImagePart names an image on a node.
type AddImagePart struct {
	// Node is the node's ID, or "" for the manager that is called.
	Node string `json:",omitempty"`
	// Digest is the image's ID on that node.
	Digest string
	// Platform, such as linux/arm64, is refused if the image lacks it. If it is empty, the image's own are taken.
	Platform string `json:",omitempty"`
}

// SwarmImage describes an image of the swarm. A POST to [PathImages] returns one, and a GET a list, the newest first.
type SwarmImage struct {
	cluster.Image
	// Reference is what a spec names it by: swarm.alt/REPOSITORY@DIGEST.
	Reference string
	// Copies counts the holders that are up, and WantedCopies the nodes that could keep one, up to three.
	Copies       int
	WantedCopies int
	// Users lists the names of the services and revisions that use the image, sorted.
	Users []string `json:",omitempty"`
	// Current means that a service makes its tasks from the image, and does not just keep it for a rollback.
	Current bool `json:",omitempty"`
	// Stalled means that no further copy is on its way: every node without one is unfit, or fails to fetch it.
	Stalled bool `json:",omitempty"`
	// Problem is a sentence about the copies that an image in use lacks.
	Problem string `json:",omitempty"`
}

// WithoutPlatforms returns the images without those that were pushed only as a platform of another.
func WithoutPlatforms(all []SwarmImage) []SwarmImage {
	isPart := map[string]bool{}
	for _, img := range all {
		for _, part := range img.Parts {
			isPart[part.Digest] = isPart[part.Digest] || part.Digest != img.ID
		}
	}

	return slices.DeleteFunc(slices.Clone(all), func(img SwarmImage) bool {
		return img.Pushed && isPart[img.ID] && len(img.Users) == 0 &&
			!slices.ContainsFunc(img.Names, cluster.IsSwarmTag)
	})
}
