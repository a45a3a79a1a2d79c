// Package push serves /v2/ of the OCI distribution specification to the operators of stacks, and makes what they push
// images of the swarm. It has no catalog, and deletes nothing. See docs/internals/design/images.md.
//
// The repository shop/web belongs to the stack shop, and is swarm.alt/shop/web in the records. All requests for one
// stack go to one manager, its home, which the caller chooses. Blobs are in that manager's content store, beside those
// of every other image, so a stack sees only those that it has: the ones that it has uploaded within the hour, and
// those of its images (blobs.go).
//
// # A push
//
//  1. The client asks for each blob with HEAD. One that the stack has is held for an hour, and is not sent.
//  2. It uploads the others, at once or in chunks, straight to the disk (uploads.go).
//  3. It sends the manifest. The home checks that it describes an image, and that the stack has each blob that it
//     names (image.go).
//  4. The leader writes the image's record, without the tag. Its planner picks keepers, which fetch the image.
//  5. Once one of them has it, the leader moves the tag, and the client gets its answer (manifests.go).
//
// Uploads are known in the home's memory alone. After its death the client starts again, with another home.
package push
