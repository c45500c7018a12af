package proxy

import "sync"

// bufferSize is the size of every pooled buffer. It is large enough to make the cost of system
// calls negligible (a 512 MiB study needs 4,096), and small enough that each of Orthanc's 50 HTTP
// threads can hold a buffer.
const bufferSize = 128 << 10

// bufferPool provides the buffers with which bodies are copied.
type bufferPool struct{ pool sync.Pool }

func newBufferPool() *bufferPool {
	return &bufferPool{pool: sync.Pool{New: func() any { return new([bufferSize]byte) }}}
}

// Get returns a buffer.
func (b *bufferPool) Get() []byte { return b.pool.Get().(*[bufferSize]byte)[:] }

// Put returns a buffer to the pool.
func (b *bufferPool) Put(buf []byte) { b.pool.Put((*[bufferSize]byte)(buf[:bufferSize])) }
