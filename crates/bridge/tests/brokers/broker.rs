//! A copy of the lab's broker: the same frames, the same two queues for each class, the same answer window and the same fault. A
//! worker's answer after the window ends the broker, as a `TypeError` ends the original.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use zmq::{Context, DONTWAIT, Socket};

/// `ansInterval` of the original.
pub(crate) const WINDOW: Duration = Duration::from_millis(2_000);

type Name = Vec<u8>;
type Frames = Vec<Vec<u8>>;

/// Counters and lists that tests can read.
#[derive(Debug, Default)]
pub(crate) struct BrokerStats {
    stop: AtomicBool,
    /// Requests received from clients.
    pub(crate) requests: AtomicUsize,
    /// Jobs sent to workers, including repeats.
    pub(crate) dispatched: AtomicUsize,
    /// Replies sent to clients.
    pub(crate) replies: AtomicUsize,
    /// Answer windows that ended without an answer.
    pub(crate) expired: AtomicUsize,
    /// True after a late answer has ended the broker.
    pub(crate) died: AtomicBool,
    /// Waiting workers by class.
    waiting: Mutex<HashMap<String, Vec<Name>>>,
    /// Names of the clients.
    clients: Mutex<Vec<String>>,
}

impl BrokerStats {
    /// Number of waiting workers of the class.
    pub(crate) fn waiting(&self, class: &str) -> usize {
        self.waiting.lock().unwrap().get(class).map_or(0, Vec::len)
    }

    /// Names of the clients.
    pub(crate) fn clients(&self) -> Vec<String> {
        self.clients.lock().unwrap().clone()
    }

    /// Reads one of the counters.
    pub(crate) fn count(of: &AtomicUsize) -> usize {
        of.load(Ordering::Relaxed)
    }
}

/// A running broker. Dropping it ends the broker and its state.
pub(crate) struct Broker {
    clients_port: u16,
    workers_port: u16,
    /// What tests can read.
    pub(crate) stats: Arc<BrokerStats>,
    thread: Option<JoinHandle<()>>,
}

impl Broker {
    /// Starts a broker on free ports.
    pub(crate) fn start(window: Duration) -> Self {
        Self::on(free_port(), free_port(), window)
    }

    /// Starts a broker on these ports, for example as a restarted broker without its old state.
    pub(crate) fn on(clients_port: u16, workers_port: u16, window: Duration) -> Self {
        let context = Context::new();
        let (clients, workers) = (bind_router(&context, clients_port), bind_router(&context, workers_port));
        let stats = Arc::new(BrokerStats::default());
        let state = BrokerState {
            clients,
            workers,
            window,
            stats: Arc::clone(&stats),
            idle: HashMap::new(),
            queued: HashMap::new(),
            busy: HashMap::new(),
        };
        let thread = std::thread::spawn(move || state.serve(context));
        Self { clients_port, workers_port, stats, thread: Some(thread) }
    }

    /// Both ports, for a restart.
    pub(crate) fn ports(&self) -> (u16, u16) {
        (self.clients_port, self.workers_port)
    }

    /// Address for clients.
    pub(crate) fn clients(&self) -> String {
        format!("tcp://127.0.0.1:{}", self.clients_port)
    }

    /// Address for workers.
    pub(crate) fn workers(&self) -> String {
        format!("tcp://127.0.0.1:{}", self.workers_port)
    }

    /// Ends the broker. Its ports are free when this returns.
    pub(crate) fn kill(&mut self) {
        self.stats.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A free port below the range that the kernel uses for outgoing connections, so that a restarted broker finds its port free.
/// The UDP port with the same number stays bound until the process ends, so that no other test takes it meanwhile.
pub(crate) fn free_port() -> u16 {
    const FIRST: u32 = 5_000;
    const COUNT: u32 = 6_900;
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let start = std::process::id().wrapping_mul(2_654_435_761);
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) as u32;
        let port = u16::try_from(FIRST + start.wrapping_add(step) % COUNT).unwrap();
        if let Ok(reservation) = std::net::UdpSocket::bind(("127.0.0.1", port))
            && std::net::TcpListener::bind(("127.0.0.1", port)).is_ok()
        {
            std::mem::forget(reservation);
            return port;
        }
    }
    panic!("no port is free");
}

fn bind_router(context: &Context, port: u16) -> Socket {
    let socket = context.socket(zmq::ROUTER).unwrap();
    socket.set_linger(0).unwrap();
    socket.bind(&format!("tcp://127.0.0.1:{port}")).unwrap();
    socket
}

struct RunningJob {
    class: String,
    job: Frames,
    deadline: Option<Instant>,
}

struct BrokerState {
    clients: Socket,
    workers: Socket,
    window: Duration,
    stats: Arc<BrokerStats>,
    idle: HashMap<String, VecDeque<Name>>,
    /// Waiting requests `[c, '', m]` by class.
    queued: HashMap<String, VecDeque<Frames>>,
    busy: HashMap<Name, RunningJob>,
}

impl BrokerState {
    fn serve(mut self, mut context: Context) {
        while !self.stats.stop.load(Ordering::Relaxed) && !self.stats.died.load(Ordering::Relaxed) {
            let mut items = [self.clients.as_poll_item(zmq::POLLIN), self.workers.as_poll_item(zmq::POLLIN)];
            zmq::poll(&mut items, 5).unwrap();
            while let Ok(frames) = self.clients.recv_multipart(DONTWAIT) {
                self.on_client_message(frames);
            }
            while let Ok(frames) = self.workers.recv_multipart(DONTWAIT) {
                self.on_worker_message(frames);
            }
            self.check_timeouts();
            let waiting =
                self.idle.iter().map(|(class, idle)| (class.clone(), idle.iter().cloned().collect()));
            *self.stats.waiting.lock().unwrap() = waiting.collect();
        }
        let Self { clients, workers, .. } = self;
        drop((clients, workers));
        context.destroy().unwrap();
    }

    /// Handles a client's request `[c, '', m, class]`.
    fn on_client_message(&mut self, mut frames: Frames) {
        assert_eq!(frames.len(), 4, "a client's frames: {frames:?}");
        self.stats.requests.fetch_add(1, Ordering::Relaxed);
        self.stats.clients.lock().unwrap().push(String::from_utf8_lossy(&frames[0]).into_owned());
        let class = text(frames.pop().unwrap());
        self.send_request(frames, class);
    }

    /// Handles a worker's registration `[w, '', '', class]` or answer `[w, '', c, '', r, class]`.
    fn on_worker_message(&mut self, mut frames: Frames) {
        let class = text(frames.pop().unwrap());
        let worker = frames[0].clone();
        assert!([3, 5].contains(&frames.len()), "a worker's frames: {frames:?}");
        if frames.len() == 5 {
            let Some(busy) = self.busy.get_mut(&worker) else {
                self.stats.died.store(true, Ordering::Relaxed);
                return;
            };
            busy.deadline = None;
            self.stats.replies.fetch_add(1, Ordering::Relaxed);
            let _ = self.clients.send_multipart(&frames[2..], 0);
        }
        match self.queued.get_mut(&class).and_then(VecDeque::pop_front) {
            Some(job) => self.send_to_worker(worker, job, class),
            None => self.idle.entry(class).or_default().push_back(worker),
        }
    }

    fn send_request(&mut self, job: Frames, class: String) {
        match self.idle.get_mut(&class).and_then(VecDeque::pop_front) {
            Some(worker) => self.send_to_worker(worker, job, class),
            None => self.queued.entry(class).or_default().push_back(job),
        }
    }

    fn send_to_worker(&mut self, worker: Name, job: Frames, class: String) {
        self.stats.dispatched.fetch_add(1, Ordering::Relaxed);
        let mut message = vec![worker.clone(), Vec::new()];
        message.extend(job.iter().cloned());
        // ZeroMQ drops messages to a disconnected worker without an error.
        let _ = self.workers.send_multipart(&message, 0);
        let deadline = Some(Instant::now() + self.window);
        self.busy.insert(worker, RunningJob { class, job, deadline });
    }

    fn check_timeouts(&mut self) {
        let now = Instant::now();
        let late = self.busy.iter().filter(|(_, busy)| busy.deadline.is_some_and(|deadline| now >= deadline));
        for worker in late.map(|(worker, _)| worker.clone()).collect::<Vec<_>>() {
            self.stats.expired.fetch_add(1, Ordering::Relaxed);
            let busy = self.busy.remove(&worker).unwrap();
            self.send_request(busy.job, busy.class);
        }
    }
}

fn text(frame: Vec<u8>) -> String {
    String::from_utf8(frame).unwrap()
}
