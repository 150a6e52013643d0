//! What real and simulated disks and networks have in common. As in `kernel.rs`, no test here may start a process.

mod disk {
    mod contract;
}
mod reactor {
    mod contract;
}
