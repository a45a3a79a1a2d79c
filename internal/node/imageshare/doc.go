// Package imageshare passes images from node to node. It decides who may fetch an image and from whom, and carries
// the bytes. The engine stores and verifies them. It never decides which nodes keep an image.
//
// # A fetch
//
//  1. The engine begins a transfer (transfer.go). At the first blob that it lacks, the node asks the leader for
//     sources (node.go).
//  2. The leader checks that the node may have the image (access.go). For a registry's image that takes a proof: the
//     registry has resolved it with the login of the task's service, just now or as Service.Pulled records.
//  3. The leader puts the node at the end of the image's line (line.go), and chooses up to three sources: nodes that
//     have the image, or that stand earlier in the line. So nobody waits in a circle. The first in line gets none,
//     and asks the registry.
//  4. The leader grants the fetch at each source (leader.go). A grant opens the source's port to that node, and lets it
//     read the blobs of that image (source.go). It ends a minute after its last use.
//  5. The node dials all its sources, and gets each blob from one of them. With HEAD it waits at a source that is
//     still fetching, for as long as bytes arrive there.
//  6. If no source gives a blob, the engine asks the registry. Its last resort is a source behind a manager's relay.
//  7. The node tells the leader that it has ended.
//
// Lines are in the leader's memory alone. A new leader starts from the holders of records and from running tasks.
package imageshare
