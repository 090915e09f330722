//! What the measurements over ZeroMQ share: sockets, threads, a minimal broker, and the comparison with it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use zmq::{Context, DONTWAIT, Socket, SocketType};

use crate::limits::{HIGH_WATER, ITERATION_MESSAGES, POLL_MS};
use crate::report::{self, DURABILITY, median};
use crate::{Result, StepError};

/// A message.
pub(crate) type Frames = Vec<Vec<u8>>;

/// Addresses of a broker, one `tcp://HOST:PORT` for each of its nodes.
pub(crate) struct Addresses {
    pub(crate) clients: Vec<String>,
    pub(crate) workers: Vec<String>,
}

pub(crate) fn socket(context: &Context, kind: SocketType) -> zmq::Result<Socket> {
    let socket = context.socket(kind)?;
    socket.set_linger(0)?;
    socket.set_rcvhwm(HIGH_WATER)?;
    socket.set_sndhwm(HIGH_WATER)?;
    Ok(socket)
}

/// Returns the messages that wait at a socket, at most those of one iteration.
pub(crate) fn waiting(socket: &Socket) -> impl Iterator<Item = Frames> {
    (0..ITERATION_MESSAGES).map_while(|_| socket.recv_multipart(DONTWAIT).ok())
}

/// Threads that end when this value is dropped.
#[derive(Default)]
pub(crate) struct Threads {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Threads {
    /// Starts a thread that repeats `step`, which must return soon. An error means that the measurement is over.
    pub(crate) fn repeat(
        &mut self,
        name: &str,
        mut step: impl FnMut() -> zmq::Result<()> + Send + 'static,
    ) -> std::io::Result<()> {
        let stop = Arc::clone(&self.stop);
        let run = move || while !stop.load(Ordering::Relaxed) && step().is_ok() {};
        self.threads.push(std::thread::Builder::new().name(name.to_owned()).spawn(run)?);
        Ok(())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // If the thread has panicked, the panic is already reported.
            let _ = thread.join();
        }
    }
}

/// The sockets of a minimal broker.
pub(crate) struct Ports {
    pub(crate) clients: Socket,
    pub(crate) workers: Socket,
}

/// The protocol of a minimal broker. Messages to programs that have disconnected are lost.
pub(crate) trait Protocol: Default + Send + 'static {
    fn on_worker_message(&mut self, ports: &Ports, frames: Frames);
    fn on_client_message(&mut self, ports: &Ports, frames: Frames);
    /// Gives the oldest requests to the workers that have been free the longest.
    fn dispatch(&mut self, ports: &Ports);
}

/// A minimal broker for comparison. It stores nothing and does not detect lost workers. Dropping it stops it.
pub(crate) struct BareBroker {
    pub(crate) addresses: Addresses,
    _thread: Threads,
}

impl BareBroker {
    /// Binds two free ports on loopback.
    pub(crate) fn start<P: Protocol>() -> Result<Self> {
        let context = Context::new();
        let bind = || {
            let router = socket(&context, zmq::ROUTER)?;
            router.bind("tcp://127.0.0.1:*")?;
            let url = router.get_last_endpoint()?.map_err(|_| zmq::Error::EINVAL)?;
            Ok((router, vec![url]))
        };
        let failed = |error: zmq::Error| StepError::new("binding the bare broker", error);
        let ((clients, clients_at), (workers, workers_at)) =
            (bind().map_err(failed)?, bind().map_err(failed)?);
        let (ports, mut broker, mut thread) = (Ports { clients, workers }, P::default(), Threads::default());
        let step = move || {
            let mut items = [&ports.workers, &ports.clients].map(|socket| socket.as_poll_item(zmq::POLLIN));
            zmq::poll(&mut items, POLL_MS)?;
            waiting(&ports.workers).for_each(|frames| broker.on_worker_message(&ports, frames));
            waiting(&ports.clients).for_each(|frames| broker.on_client_message(&ports, frames));
            broker.dispatch(&ports);
            Ok(())
        };
        thread.repeat("bare", step).map_err(|error| StepError::new("starting the bare broker", error))?;
        Ok(Self { addresses: Addresses { clients: clients_at, workers: workers_at }, _thread: thread })
    }
}

/// One measurement of one broker.
pub(crate) struct Round<'a> {
    /// Counted from 1.
    pub(crate) number: usize,
    /// `bare` or `understudy`.
    pub(crate) broker: &'static str,
    /// What is guaranteed when a request is accepted.
    pub(crate) durability: &'static str,
    pub(crate) addresses: &'a Addresses,
}

/// Measures both brokers in each round, so that changes of the machine's load affect both, and prints a table with these two
/// `columns`. `measure` returns a line of JSON, the rate and a time; of two times the table has the one that `choose` returns.
/// Returns a line with the ratio of the rates.
pub(crate) fn compare<P: Protocol>(
    rounds: usize,
    cluster: &Addresses,
    columns: [&str; 2],
    choose: fn(u64, u64) -> u64,
    measure: impl Fn(Round<'_>) -> Result<(serde_json::Value, u64, u64)>,
) -> Result<String> {
    let brokers = [("bare", "bare libzmq", "keeps nothing"), ("understudy", "understudy", DURABILITY)];
    let (mut rates, mut times) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for number in 1..=rounds {
        // Each round needs a new one, because the minimal broker does not notice when workers disconnect.
        let bare = BareBroker::start::<P>()?;
        for (index, addresses) in [&bare.addresses, cluster].into_iter().enumerate() {
            let (broker, _, durability) = brokers[index];
            let measured = measure(Round { number, broker, durability, addresses });
            let (line, rate, time) = measured.map_err(|error| StepError::new(broker, error))?;
            report::print(&line.to_string())?;
            rates[index].push(rate);
            times[index].push(time);
        }
    }
    let rates = rates.map(|rates| median(&rates));
    let mut table = vec![["broker", columns[0], columns[1]].map(String::from)];
    for (((_, name, durability), rate), times) in brokers.into_iter().zip(rates).zip(times) {
        let time = times.into_iter().reduce(choose).unwrap_or(0);
        table.push([format!("{name}, {durability}"), rate.to_string(), time.to_string()]);
    }
    report::print_table(&table)?;
    let percent = rates[1].saturating_mul(100).checked_div(rates[0]).unwrap_or(0);
    Ok(format!("ratio: {}.{:02} of the bare broker", percent / 100, percent % 100))
}
