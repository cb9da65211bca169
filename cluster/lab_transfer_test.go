package cluster

import (
	"io"
	"net"
	"os"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/transport"
)

// A transferFault interrupts one snapshot transfer.
type transferFault struct {
	// to is the receiver's address.
	to string
	// fraction is the part of the snapshot that arrives. It is less than 1.
	fraction float64
	// isSilent leaves the connection open at both ends, even after the network heals. Otherwise it is reset.
	isSilent bool
	// happened is closed when the transfer has been interrupted.
	happened chan struct{}
}

// InstallSnapshot streams a snapshot through two pipes, which have the timeouts of real connections.
func (t networkTransport) InstallSnapshot(
	_ raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	c, err := t.dial(to)
	if err != nil {
		return err
	}

	sender := t.lab.running(string(args.ID))
	if sender == nil {
		return errProcessExited
	}

	senderEnd, fromSender := net.Pipe()
	toReceiver, receiverEnd := net.Pipe()
	responses := make(chan raft.RPCResponse, 1)
	go c.carrySnapshot(fromSender, toReceiver, args.Size)
	go func() { responses <- c.receiveSnapshot(receiverEnd, *args) }()

	conn := transport.NewSnapshotConn(sender.ctx, senderEnd)
	defer conn.Close()
	if _, err := io.Copy(conn, data); err != nil {
		return err
	}

	select {
	case r := <-responses:
		if !c.carry(c.back, smallMessage) || c.ctx.Err() != nil {
			return os.ErrDeadlineExceeded
		}
		if r.Error == nil {
			*resp = *r.Response.(*raft.InstallSnapshotResponse) // Raft gives no other response to this request.
		}
		return r.Error
	case <-c.ctx.Done():
		return io.EOF
	case <-sender.ctx.Done():
		return errProcessExited
	}
}

// carrySnapshot is the network between the two ends of a transfer. It delivers one byte that stands for the
// request, and then the snapshot. So a path that loses only large messages stalls the transfer, too.
func (c *labConn) carrySnapshot(fromSender, toReceiver net.Conn, size int64) {
	reset := func() {
		fromSender.Close()
		toReceiver.Close()
	}

	fault := c.lab.network.nextTransferFault.Load()
	isFaulty := fault != nil && fault.to == c.out.to && c.lab.network.nextTransferFault.CompareAndSwap(fault, nil)
	if isFaulty {
		size = int64(fault.fraction * float64(size))
	}

	state := make([]byte, size)
	if _, err := io.ReadFull(fromSender, state); err != nil || !c.carry(c.out, smallMessage) {
		reset()
		return
	}

	// These writes fail if the receiver has given up.
	_, _ = toReceiver.Write([]byte{0})
	if link, _ := c.lab.faultOf(c.out); !link.loses(len(state)) || c.carry(c.out, len(state)) {
		_, _ = toReceiver.Write(state)
	}

	if isFaulty {
		close(fault.happened)
		if !fault.isSilent {
			reset()
		}
	}
}

// receiveSnapshot passes a transfer to the receiving node, and returns that node's response.
func (c *labConn) receiveSnapshot(conn net.Conn, args raft.InstallSnapshotRequest) raft.RPCResponse {
	n := c.server.node
	conn = transport.NewRequestConn(conn, n.cfg.HeartbeatTimeout)
	defer conn.Close()

	if _, err := conn.Read(make([]byte, 1)); err != nil {
		return raft.RPCResponse{Error: err}
	}

	responses := make(chan raft.RPCResponse, 1)
	c.deliver(raft.RPC{Command: &args, Reader: io.LimitReader(conn, args.Size), RespChan: responses})

	select {
	case r := <-responses:
		return r
	case <-n.ctx.Done():
		return raft.RPCResponse{Error: errProcessExited}
	}
}
